// Creates a topic, appends to it, and reads it from a group's committed offset: see docs/use/languages.md.

import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.protobuf.ByteString;
import io.grpc.Channel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.util.List;
import quorumlog.v1.ConsumeRecordsRequest;
import quorumlog.v1.GroupsGrpc;
import quorumlog.v1.ProduceRecordsRequest;
import quorumlog.v1.RecordsGrpc;
import quorumlog.v1.Service.CommitOffsetsRequest;
import quorumlog.v1.Service.Consistency;
import quorumlog.v1.Service.CreateTopicRequest;
import quorumlog.v1.Service.DescribeGroupRequest;
import quorumlog.v1.TopicsGrpc;

public class Orders {
  public static void main(String[] args) {
    if (args.length < 4 || !List.of("produce", "consume").contains(args[1])) {
      System.err.println("usage: Orders HOST:PORT produce TOPIC VALUE... | Orders HOST:PORT consume TOPIC GROUP");
      System.exit(1);
    }
    // A record can exceed the default limit of 4 MiB.
    var channel = ManagedChannelBuilder.forTarget(args[0]).usePlaintext().maxInboundMessageSize(20 << 20).build();
    try {
      if (args[1].equals("produce")) {
        createIfMissing(channel, args[2]);
        produce(channel, args[2], List.of(args).subList(3, args.length));
      } else {
        consume(channel, args[2], args[3]);
      }
    } finally {
      channel.shutdownNow();
    }
  }

  static void createIfMissing(Channel channel, String topic) {
    var request = CreateTopicRequest.newBuilder().setName(topic).setPartitions(1);
    try {
      TopicsGrpc.newBlockingStub(channel).withDeadlineAfter(30, SECONDS).createTopic(request.build());
    } catch (StatusRuntimeException error) {
      if (error.getStatus().getCode() != Status.Code.ALREADY_EXISTS) throw error;
    }
  }

  /** Appends all values, or none. */
  static void produce(Channel channel, String topic, List<String> values) {
    var request = ProduceRecordsRequest.newBuilder().setTopic(topic);
    for (var value : values) request.addRecordsBuilder().setValue(ByteString.copyFromUtf8(value));
    var response = RecordsGrpc.newBlockingStub(channel).withDeadlineAfter(30, SECONDS).produce(request.build());
    System.out.println("appended at offset " + response.getPositions(0).getOffset());
  }

  /** Prints the records up to the end. It commits afterwards, so a crash repeats records and loses none. */
  static void consume(Channel channel, String topic, String group) {
    var request = resumed(channel, topic, group);
    while (true) {
      var response = RecordsGrpc.newBlockingStub(channel).withDeadlineAfter(30, SECONDS).consume(request.build());
      for (var record : response.getRecordsList()) {
        System.out.println(record.getOffset() + " " + (record.hasValue() ? record.getValue().toStringUtf8() : "(null)"));
      }
      var commit = CommitOffsetsRequest.newBuilder().setGroup(group);
      commit.addOffsetsBuilder().setTopic(topic).setTopicId(response.getTopicId()).setOffset(response.getNextOffset());
      GroupsGrpc.newBlockingStub(channel).withDeadlineAfter(30, SECONDS).commitOffsets(commit.build());
      if (response.getNextOffset() >= response.getEndOffset()) return;
      request.setTopicId(response.getTopicId()).setOffset(response.getNextOffset());
    }
  }

  /** Returns a read from the group's committed offset, or from the start if it has none. */
  static ConsumeRecordsRequest.Builder resumed(Channel channel, String topic, String group) {
    var read = ConsumeRecordsRequest.newBuilder().setTopic(topic);
    var request = DescribeGroupRequest.newBuilder().setGroup(group).addTopics(topic);
    request.setConsistency(Consistency.CONSISTENCY_LINEARIZABLE);
    try {
      var response = GroupsGrpc.newBlockingStub(channel).withDeadlineAfter(30, SECONDS).describeGroup(request.build());
      for (var each : response.getPartitionsList()) {
        if (each.getPartition() == 0 && each.hasOffset()) read.setOffset(each.getOffset());
      }
    } catch (StatusRuntimeException error) {
      if (error.getStatus().getCode() != Status.Code.NOT_FOUND) throw error;
    }
    return read;
  }
}
